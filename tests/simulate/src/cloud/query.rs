//! The parts of the STS and EC2 query APIs that EKS clients need.

use super::{
    RequestContext,
    call::{CloudResponse, HandlerResult},
    eks::{ACCOUNT, Templates},
    signature::Scope,
};

pub(super) fn answer(
    templates: &mut Templates,
    request: RequestContext<'_>,
    scope: &Scope,
) -> HandlerResult {
    let form = request.call.form();
    if let Some(response) = templates.handle(&form, request.settings.page) {
        return response;
    }
    let value = |name: &str| {
        let mut found = form.iter().filter(|(key, _)| key == name);
        found.next().map_or_default(|(_, value)| value.as_str())
    };
    match value("Action") {
        "GetCallerIdentity" => Ok(CloudResponse::xml(format!(
            "<GetCallerIdentityResponse><GetCallerIdentityResult><Account>{ACCOUNT}</Account>\
             </GetCallerIdentityResult></GetCallerIdentityResponse>"
        ))),
        "DescribeSubnets" => {
            let request = form
                .iter()
                .filter(|(name, _)| name.starts_with("SubnetId."));
            let items = request.map(|(_, id)| {
                // The last letter of the ID is the zone: `subnet-0a` is in zone a.
                let letter = id.chars().last().unwrap_or('a');
                format!(
                    "<item><subnetId>{id}</subnetId><availabilityZone>{}{letter}</availabilityZone></item>",
                    scope.region
                )
            });
            let items = items.collect::<String>();
            Ok(CloudResponse::xml(format!(
                "<DescribeSubnetsResponse><subnetSet>{items}</subnetSet></DescribeSubnetsResponse>"
            )))
        }
        "DescribeImages" => {
            // An image whose ID ends in `u` is an Ubuntu image.
            let device = if value("ImageId.1").ends_with('u') {
                "/dev/sda1"
            } else {
                "/dev/xvda"
            };
            Ok(CloudResponse::xml(format!(
                "<DescribeImagesResponse><imagesSet><item><rootDeviceName>{device}</rootDeviceName></item></imagesSet>\
                 </DescribeImagesResponse>"
            )))
        }
        other => Err(CloudResponse::error(
            400,
            "InvalidAction",
            &format!("no action {other} here"),
        )),
    }
}
